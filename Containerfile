# Build:  podman build -t millrace .
# Run:    podman run --restart=on-failure -p 9092:9092 -v millrace-data:/var/lib/millrace millrace --advertise HOST:9092
ARG BASE=docker.io/library/debian:bookworm-slim
# `ready` takes the binary from the context's file `millrace`, as packaging/image/build.sh does.
ARG PROGRAM=compiled

FROM docker.io/library/rust:1.95-slim-bookworm AS compiled
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --profile dist --locked -p millrace-broker --bin millrace && mv target/dist/millrace /millrace

FROM scratch AS ready
COPY millrace /millrace

FROM ${PROGRAM} AS program

FROM ${BASE}
# Compose files for Kafka mount their volumes at the other folders, and a new volume takes its folder's owner.
RUN groupadd --gid 9092 millrace \
    && useradd --uid 9092 --gid 9092 --home-dir /var/lib/millrace --shell /usr/sbin/nologin millrace \
    && install -d -o millrace -g millrace -m 0750 /var/lib/millrace /var/lib/kafka/data /bitnami /bitnami/kafka \
    && install -d /etc/kafka/docker /etc/confluent/docker \
    && ln -s /etc/kafka/docker/run /etc/confluent/docker/run
COPY --from=program /millrace /usr/local/bin/millrace
COPY packaging/image/entrypoint.sh /usr/local/bin/millrace-entrypoint
COPY packaging/image/run.sh /etc/kafka/docker/run
LABEL org.opencontainers.image.title=Millrace org.opencontainers.image.licenses=Apache-2.0
ENV MILLRACE_DEFAULTS="listeners=0.0.0.0:9092 log.dir=/var/lib/millrace" MILLRACE_KAFKA_VARIABLES=all
USER 9092:9092
VOLUME /var/lib/millrace
EXPOSE 9092
# SIGTERM starts the graceful stop: drain, flush, clean marker.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/millrace-entrypoint"]
