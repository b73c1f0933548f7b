<?xml version="1.0" encoding="UTF-8"?>
<!-- Builds the library and the example in one run, because Kotlin's compiler takes long to start. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.example</groupId>
  <artifactId>all</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <modules>
    <module>../../../clients/kotlin</module>
    <module>android</module>
  </modules>
</project>
