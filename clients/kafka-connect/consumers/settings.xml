<?xml version="1.0" encoding="UTF-8"?>
<!-- The POMs of Flink and Debezium name further repositories. Central has all that ../check needs, so an empty mirror replaces the others. -->
<settings xmlns="http://maven.apache.org/SETTINGS/1.0.0">
  <mirrors>
    <mirror>
      <id>only-central</id>
      <mirrorOf>!central,*</mirrorOf>
      <url>file:///nonexistent</url>
    </mirror>
  </mirrors>
</settings>
