<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 http://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.vltava</groupId>
  <artifactId>testcontainers-tests</artifactId>
  <version>1</version>

  <!-- drivers.py names the artifact and its version, which differ between Testcontainers 1 and 2. -->
  <dependencies>
    <dependency>
      <groupId>org.testcontainers</groupId>
      <artifactId>${module.artifact}</artifactId>
      <version>${module.version}</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
