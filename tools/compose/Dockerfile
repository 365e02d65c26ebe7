# The broker's image. It runs a single broker for clients on the host. From the repository root:
#
#   docker build -f tools/compose/Dockerfile -t ringlog .
#   docker run -p 127.0.0.1:9092:9092 ringlog
FROM rust:1.100-bookworm AS build
WORKDIR /ringlog
COPY . .
# For `ringlog version`: --build-arg BUILD_COMMIT=$(git rev-parse --short HEAD)
ARG BUILD_COMMIT
RUN cargo build --release --locked && strip target/release/ringlog

FROM debian:bookworm-slim
# Object stores need the CAs, and Kerberos the library. Health checks and the Helm chart use the programs.
RUN apt-get update && apt-get install --yes --no-install-recommends \
        ca-certificates curl jq libgssapi-krb5-2 netcat-openbsd \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --no-log-init --uid 10001 --no-create-home ringlog
COPY --from=build /ringlog/target/release/ringlog /usr/local/bin/ringlog
COPY tools/compose/server.properties /etc/ringlog/server.properties
COPY tools/compose/server.properties /etc/kafka/docker/server.properties
COPY tools/compose/entrypoint /usr/local/bin/entrypoint
COPY tools/compose/run /etc/kafka/docker/run
COPY tools/compose/kafka-tool /opt/kafka/bin/kafka-topics.sh
# A new volume inherits the mode of its directory, which lets the container run as any user. The second list has the
# directories that the user of the image apache/kafka can write to. The modes of copied files depend on the checkout.
RUN install --directory --owner=10001 --group=10001 --mode=1777 /var/lib/ringlog /var/lib/kafka /var/lib/kafka/data \
    && install --directory --mode=1777 /tmp/kafka-logs /tmp/kraft-combined-logs /opt/kafka /opt/kafka/logs \
        /opt/kafka/config /etc/kafka /etc/kafka/secrets /mnt/shared/config \
    && chmod 644 /etc/ringlog/server.properties /etc/kafka/docker/server.properties \
    && chmod 755 /usr/local/bin/entrypoint /etc/kafka/docker/run /opt/kafka/bin/kafka-topics.sh \
    && for tool in cluster broker-api-versions metadata-quorum console-producer console-consumer consumer-groups \
        get-offsets configs acls storage server-start; do ln -s kafka-topics.sh "/opt/kafka/bin/kafka-$tool.sh"; done
# Kerberos's replay cache must be writable, even if the root file system is not.
ENV KRB5RCACHEDIR=/dev/shm
USER 10001:10001
VOLUME /var/lib/ringlog /var/lib/kafka/data
EXPOSE 9092 9640
ENTRYPOINT ["entrypoint"]
CMD ["/etc/kafka/docker/run"]
