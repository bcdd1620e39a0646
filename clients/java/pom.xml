<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <groupId>org.example.rm</groupId>
  <artifactId>rmlock</artifactId>
  <version>0.3.0</version>
  <name>rmlock</name>
  <description>Fair distributed locks with fencing tokens, through the host's rm agent</description>
  <url>https://example.org/rm</url>
  <licenses>
    <license><name>MIT</name></license>
    <license><name>Apache-2.0</name></license>
  </licenses>

  <properties>
    <maven.compiler.release>17</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <package.declaration>package rmlock;</package.declaration>
  </properties>

  <build>
    <sourceDirectory>${project.build.directory}/src</sourceDirectory>
    <resources>
      <resource>
        <directory>.</directory>
        <includes><include>LICENSE-*</include></includes>
        <targetPath>META-INF</targetPath>
      </resource>
    </resources>
    <plugins>
      <!-- RmLock.java has no package, so that programs can copy it. This step adds one. -->
      <plugin>
        <artifactId>maven-resources-plugin</artifactId>
        <version>3.3.0</version>
        <executions>
          <execution>
            <phase>generate-sources</phase>
            <goals><goal>copy-resources</goal></goals>
            <configuration>
              <outputDirectory>${project.build.sourceDirectory}/rmlock</outputDirectory>
              <useDefaultDelimiters>false</useDefaultDelimiters>
              <delimiters><delimiter>// [[*]]</delimiter></delimiters>
              <resources>
                <resource>
                  <directory>.</directory>
                  <includes><include>RmLock.java</include></includes>
                  <filtering>true</filtering>
                </resource>
              </resources>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.10.1</version>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.3.0</version>
        <configuration>
          <archive>
            <manifestEntries><Automatic-Module-Name>rmlock</Automatic-Module-Name></manifestEntries>
          </archive>
        </configuration>
      </plugin>
      <plugin>
        <artifactId>maven-install-plugin</artifactId>
        <version>3.1.0</version>
      </plugin>
    </plugins>
  </build>
</project>
