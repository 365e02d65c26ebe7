# The broker's image. It runs a single broker for clients on the host. From the repository root:
#
#   docker build -f tools/compose/Dockerfile -t ringlog .
#   docker run --security-opt seccomp=tools/compose/seccomp.json --ulimit memlock=-1 -p 127.0.0.1:9092:9092 ringlog
FROM rust:1.95-bookworm AS build
WORKDIR /ringlog
COPY . .
# For `ringlog version`: --build-arg BUILD_COMMIT=$(git rev-parse --short HEAD)
ARG BUILD_COMMIT
RUN cargo build --release --locked && strip target/release/ringlog

FROM debian:bookworm-slim
# A new volume inherits the owner of this directory.
RUN useradd --no-log-init --uid 10001 --no-create-home ringlog \
    && install --directory --owner=ringlog --group=ringlog --mode=0750 /var/lib/ringlog
COPY --from=build /ringlog/target/release/ringlog /usr/local/bin/ringlog
COPY tools/compose/server.properties /etc/ringlog/server.properties
USER 10001:10001
VOLUME /var/lib/ringlog
EXPOSE 9092 9640
ENTRYPOINT ["ringlog"]
CMD ["start", "--config", "/etc/ringlog/server.properties"]
