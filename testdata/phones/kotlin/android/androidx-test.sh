#!/usr/bin/env bash
# androidx-test.sh DIR CLASSPATH: Robolectric reports each step of an activity to androidx.test, which Maven Central lacks.
# This compiles classes of those names into DIR. They only listen, and no test uses them.
set -euo pipefail
src=$(mktemp -d)
trap 'rm -rf "$src"' EXIT

class() { # PACKAGE NAME SOURCE
  mkdir -p "$src/$1"
  cat >"$src/$1/$2.java" <<JAVA
package androidx.test.$1;
import android.app.*;
import android.content.Intent;
import android.os.Bundle;
import androidx.test.runner.intent.*;
import androidx.test.runner.lifecycle.*;
public $3
JAVA
}

monitor() { # PACKAGE NAME METHOD
  class "runner.$1" "$2" "interface $2 {}"
  class "runner.$1" "$2Registry" "class $2Registry { public static void registerInstance($2 monitor) {} }"
  class "internal.runner.$1" "$2Impl" "class $2Impl implements $2 { public void $3 {} }"
}

class platform.app InstrumentationRegistry 'class InstrumentationRegistry {
  static Instrumentation instrumentation;
  static Bundle arguments;
  public static void registerInstance(Instrumentation i, Bundle a) { instrumentation = i; arguments = a; }
  public static Instrumentation getInstrumentation() { return instrumentation; }
  public static Bundle getArguments() { return arguments; }
}'
class runner.lifecycle Stage 'enum Stage { PRE_ON_CREATE, CREATED, STARTED, RESUMED, PAUSED, STOPPED, RESTARTED, DESTROYED }'
class runner.lifecycle ApplicationStage 'enum ApplicationStage { PRE_ON_CREATE, CREATED }'
class runner.intent IntentStubber 'interface IntentStubber {}'
class runner.intent IntentStubberRegistry 'class IntentStubberRegistry { public static boolean isLoaded() { return false; } }'
monitor lifecycle ActivityLifecycleMonitor 'signalLifecycleChange(Stage stage, Activity activity)'
monitor lifecycle ApplicationLifecycleMonitor 'signalLifecycleChange(Application application, ApplicationStage stage)'
monitor intent IntentMonitor 'signalIntent(Intent intent)'

javac -J-XX:TieredStopAtLevel=1 -nowarn -proc:none -cp "$2" -d "$1" "$src"/*/*.java
