<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of one Cassandra release, which `start` names as -Drelease=4.1.10. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>kula</groupId>
  <artifactId>migration-source</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.cassandra</groupId>
      <artifactId>cassandra-all</artifactId>
      <version>${release}</version>
    </dependency>
  </dependencies>
  <profiles>
    <!-- Cassandra 3 loads Thrift's classes even with Thrift switched off. -->
    <profile>
      <id>thrift</id>
      <dependencies>
        <dependency>
          <groupId>org.apache.cassandra</groupId>
          <artifactId>cassandra-thrift</artifactId>
          <version>${release}</version>
        </dependency>
      </dependencies>
    </profile>
  </profiles>
</project>
