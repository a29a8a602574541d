# Three members, with the variables and volumes of the official image. The first start builds the image.
#   docker compose -f docker/compose.yaml up --wait
# Clients connect to 127.0.0.1:2181, and the dashboard is at http://127.0.0.1:8080/. See src/handbook/containers.md.
x-server: &server
  image: ${IMAGE:-ferrokeeper}
  pull_policy: never
  restart: always
  stop_grace_period: 30s
x-variables: &variables
  ZOO_SERVERS: server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181
  ZOO_4LW_COMMANDS_WHITELIST: srvr,mntr,ruok,stat,conf
services:
  zoo1:
    <<: *server
    # Only one service builds the image. Three builds would race for its tag.
    build:
      context: ..
      dockerfile: docker/Dockerfile
      # With another IMAGE the build fails. Otherwise Compose would tag Ferrokeeper with that name, even `zookeeper`.
      target: ${IMAGE:-ferrokeeper}
      args: [BUILDER, JOBS]
    hostname: zoo1
    ports: ["127.0.0.1:${ZOO1_PORT:-2181}:2181", "127.0.0.1:${ZOO1_ADMIN_PORT:-8080}:8080"]
    environment: {<<: *variables, ZOO_MY_ID: 1}
    volumes: [data1:/data, datalog1:/datalog]
  zoo2:
    <<: *server
    hostname: zoo2
    ports: ["127.0.0.1:${ZOO2_PORT:-2182}:2181", "127.0.0.1:${ZOO2_ADMIN_PORT:-8081}:8080"]
    environment: {<<: *variables, ZOO_MY_ID: 2}
    volumes: [data2:/data, datalog2:/datalog]
  zoo3:
    <<: *server
    hostname: zoo3
    ports: ["127.0.0.1:${ZOO3_PORT:-2183}:2181", "127.0.0.1:${ZOO3_ADMIN_PORT:-8082}:8080"]
    environment: {<<: *variables, ZOO_MY_ID: 3}
    volumes: [data3:/data, datalog3:/datalog]
volumes:
  data1:
  data2:
  data3:
  datalog1:
  datalog2:
  datalog3:
