<?xml version="1.0" encoding="UTF-8"?>
<!-- Everything that the newest official client can ask for. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>compat</groupId>
    <artifactId>java-clients</artifactId>
    <version>1</version>
  </parent>
  <artifactId>client-current</artifactId>
  <dependencies>
    <dependency>
      <groupId>compat</groupId>
      <artifactId>harness</artifactId>
    </dependency>
    <dependency>
      <groupId>org.apache.zookeeper</groupId>
      <artifactId>zookeeper</artifactId>
      <version>${zookeeper.version}</version>
      <exclusions>
        <exclusion>
          <groupId>ch.qos.logback</groupId>
          <artifactId>*</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
    <!-- The command line client needs it and does not bring it along. -->
    <dependency>
      <groupId>commons-cli</groupId>
      <artifactId>commons-cli</artifactId>
      <version>1.11.0</version>
    </dependency>
  </dependencies>
</project>
