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
COPY packaging/image/*.sh /usr/local/lib/millrace/
RUN /usr/local/lib/millrace/install.sh
COPY --from=program /millrace /usr/local/bin/millrace
LABEL org.opencontainers.image.title=Millrace org.opencontainers.image.licenses=Apache-2.0
ENV MILLRACE_DEFAULTS="listeners=0.0.0.0:9092 log.dir=/var/lib/millrace" MILLRACE_KAFKA_VARIABLES=all
USER 9092:9092
VOLUME /var/lib/millrace
EXPOSE 9092
# SIGTERM starts the graceful stop: drain, flush, clean marker.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/millrace-entrypoint"]
