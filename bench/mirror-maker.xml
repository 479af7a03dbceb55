<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- MirrorMaker 2, the peer of bench/mirror. It runs with the libraries of .ci/kafka-connect.xml, in the same version. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>riverrun</groupId>
  <artifactId>mirror-maker</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties><kafka.version>4.4.0</kafka.version></properties>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>connect-mirror</artifactId><version>${kafka.version}</version></dependency>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>connect-mirror-client</artifactId><version>${kafka.version}</version></dependency>
  </dependencies>
</project>
