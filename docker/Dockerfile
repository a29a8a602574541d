# Takes the place of the official zookeeper image, of Bitnami's and of Confluent's: their variables, volumes, ports, users,
# entry points and commands. `docker/build` makes the context.
FROM scratch AS plain
COPY root /
COPY --chown=1000:0 volumes /

ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    ZOO_CONF_DIR=/conf \
    ZOO_DATA_DIR=/data \
    ZOO_FALLBACK_DIR=/dev/shm/conf \
    ZOO_LOG_DIR=/logs \
    ZOOCFGDIR=/conf

WORKDIR /
# Compose takes over volumes without a name if the new image names them, too.
VOLUME ["/data", "/datalog", "/logs"]
EXPOSE 2181 2888 3888 8080
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["zkServer.sh", "status"]
ENTRYPOINT ["/docker-entrypoint.sh"]
CMD ["zkServer.sh", "start-foreground"]

# Without these, Compose would silently drop the anonymous volumes of Confluent's image. With them, parts of a volume at
# /var/lib/zookeeper are hidden. Only the latter can be detected (bin/check-volumes.sh), so this stage is the default.
FROM plain
VOLUME ["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"]
