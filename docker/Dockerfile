# Takes the place of the official zookeeper image, of Bitnami's and of Confluent's: their variables, volumes, ports, users,
# entry points and commands.
#
#   docker build --file docker/Dockerfile --tag ferrokeeper .
#
# The stage `packages` is no image. It has the archive, the Debian package and the RPM:
#
#   docker build --file docker/Dockerfile --target packages --output target/packages .

# This line also pins the compiler of the workflows, and so that of a release.
ARG BUILDER=rust:1.100.1-slim-bookworm
ARG MICROMAMBA=mambaorg/micromamba:2
ARG GOLANG=golang:1.27
FROM $BUILDER AS tools
RUN apt-get update && \
    apt-get install --yes --no-install-recommends busybox-static clang curl g++ libclang-dev libgssapi-krb5-2 python3 rsync
WORKDIR /build

FROM tools AS builder
# Two compilers at a time fit into 4 GiB. Cargo's default, one for each core, may not.
ARG JOBS=2
# The caches keep the crates and all that was compiled. Cargo detects changes by modification time, which means nothing if
# two clones share the cache, so rsync rewrites exactly the files whose content has changed.
RUN --mount=type=bind,target=/context \
    --mount=type=cache,id=ferrokeeper-crates,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=ferrokeeper-build,target=/build,sharing=locked \
    rsync --recursive --checksum --delete --exclude=/target /context/ . && \
    export CARGO_TARGET_DIR="target/$(uname -m)" && \
    cargo build --release --locked --package ferrokeeper --jobs "$JOBS" && \
    bash docker/assemble "$CARGO_TARGET_DIR/release/ferrokeeper" /image

FROM $MICROMAMBA AS micromamba
FROM $GOLANG AS golang

# The training for profile-guided optimisation would double the time. A checkout on Windows has no executable bits.
FROM tools AS packager
RUN --mount=type=bind,target=/context \
    --mount=type=bind,from=micromamba,source=/bin/micromamba,target=/usr/local/bin/micromamba \
    --mount=type=bind,from=golang,source=/usr/local/go,target=/usr/local/go \
    --mount=type=cache,id=ferrokeeper-crates,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=ferrokeeper-build,target=/build,sharing=locked \
    rsync --recursive --checksum --delete --exclude=/target /context/ . && \
    chmod +x docker/compile docker/notices docker/package/build docker/release docker/sysroot && \
    PATH=$PATH:/usr/local/go/bin CARGO_TARGET_DIR="target/$(uname -m)" docker/release --no-image --no-training /packages

FROM scratch AS packages
COPY --from=packager /packages /

# `docker/build` starts here, with a program that is already compiled.
FROM scratch AS plain
COPY --from=builder /image/root /
COPY --from=builder --chown=1000:0 /image/volumes /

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
FROM plain AS ferrokeeper
VOLUME ["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"]
