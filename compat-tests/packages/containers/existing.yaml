# A compose file as people have it: the example of the official image's page, with volumes, health checks, settings for the
# JVM, and the exporter for Prometheus.
version: "3.1"
services:
  zoo1:
    image: zookeeper
    restart: always
    hostname: zoo1
    ports: ["127.0.0.1:2181:2181", "127.0.0.1:7001:7000"]
    environment: &environment
      ZOO_MY_ID: 1
      ZOO_SERVERS: server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181
      ZOO_4LW_COMMANDS_WHITELIST: srvr,mntr,ruok
      ZOO_CFG_EXTRA: metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
        metricsProvider.httpPort=7000 metricsProvider.exportJvmInfo=true
      JVMFLAGS: -Xmx256m -XX:+UseG1GC -Dzookeeper.election.failureTimeoutMs=60000
    volumes: ["data1:/data", "datalog1:/datalog"]
    healthcheck: {test: ["CMD-SHELL", "echo ruok | nc -q 1 -w 2 localhost 2181 | grep imok"], interval: 1s}
  zoo2:
    image: zookeeper
    restart: always
    hostname: zoo2
    ports: ["127.0.0.1:2182:2181", "127.0.0.1:7002:7000"]
    environment: {<<: *environment, ZOO_MY_ID: 2}
    volumes: ["data2:/data", "datalog2:/datalog"]
    healthcheck: {test: ["CMD", "nc", "-z", "localhost", "2181"], interval: 1s}
  # Volumes that only the image names, and a limit of its own.
  zoo3:
    image: zookeeper
    restart: always
    hostname: zoo3
    ports: ["127.0.0.1:2183:2181", "127.0.0.1:7003:7000"]
    environment: {<<: *environment, ZOO_MY_ID: 3, ZOO_MAX_CLIENT_CNXNS: 400}
    healthcheck: {test: ["CMD", "bash", "-c", "exec 3<>/dev/tcp/localhost/2181; echo srvr >&3; grep Mode <&3"], interval: 1s}
volumes: {data1: , datalog1: , data2: , datalog2: }
