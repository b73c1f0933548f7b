plugins {
    id("com.android.application") version "9.6.0" apply false
    kotlin("plugin.serialization") version "2.5.0" apply false
}
