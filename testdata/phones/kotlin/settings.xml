<?xml version="1.0" encoding="UTF-8"?>
<!-- A dependency's POM may name other repositories, such as Google's. Maven must ask only Central. -->
<settings>
  <mirrors>
    <mirror>
      <id>only-central</id>
      <mirrorOf>external:*,!central</mirrorOf>
      <url>file:///nonexistent</url>
      <blocked>true</blocked>
    </mirror>
  </mirrors>
</settings>
