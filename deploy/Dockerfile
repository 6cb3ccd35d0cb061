# The image of a broker, a Connect worker or a schema registry: one binary, links by Kafka's names, and bash, BusyBox,
# curl and netcat for health checks and scripts. The target `shell` is the same.
#   docker build -t vltava -f deploy/Dockerfile .
# The variant without a shell:
#   docker build -t vltava:minimal --target minimal -f deploy/Dockerfile .
# The context has no git history. Add --build-arg VLTAVA_COMMIT=$(git rev-parse --short=7 HEAD) to record the commit.
# Where no registry is at hand, `just image` builds the same from the machine's own toolchain.

FROM rust:1.95-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends build-essential busybox ca-certificates curl netcat-openbsd \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
ARG VLTAVA_COMMIT
RUN cargo build --locked --profile dist --package vltava
RUN deploy/image/assemble target/dist/vltava /image && deploy/image/assemble-shell /shell target/dist/vltava

FROM scratch AS minimal
COPY --from=build /image /
ENV PATH=/usr/local/bin:/opt/kafka/bin
ENV VLTAVA_MOUNTED_SETTINGS=/mnt/shared/config/server.properties:/bitnami/kafka/config/server.properties
ENV VLTAVA_MOUNTED_JAAS_FILES=/bitnami/kafka/config/kafka_jaas.conf:/opt/bitnami/kafka/config/kafka_jaas.conf
ENV VLTAVA_DEFAULT_SETTINGS=/etc/vltava/server.properties
ENV VLTAVA_VOLUME_LOG_DIRS=/var/lib/vltava/data:/var/lib/vltava/vltava-data:/var/lib/kafka/data:/bitnami/kafka/data:/tmp/kraft-combined-logs:/tmp/kafka-logs:/kafka/data/%n
USER 1000:1000
WORKDIR /var/lib/vltava
EXPOSE 9092 9644
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/usr/local/bin/vltava", "health", "--ready"]
ENTRYPOINT ["/usr/local/bin/vltava"]
CMD ["serve"]

FROM minimal AS shell
COPY --from=build /shell /
ENV PATH=/usr/local/bin:/opt/kafka/bin:/bin
# Testcontainers for Node waits for the first check. With a start period, engines would delay it by five seconds.
HEALTHCHECK --interval=1s --timeout=3s --retries=45 CMD ["/usr/local/bin/vltava", "health", "--ready"]
ENTRYPOINT ["/usr/local/bin/entrypoint"]
CMD ["serve"]
