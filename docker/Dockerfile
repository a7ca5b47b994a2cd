# The four programs, to run beside a stock postgres image. From the project's root:
#   docker build --file docker/Dockerfile --tag synapsedb .
# With programs that are built and stripped already, add: --build-context programs=DIRECTORY
FROM rust:1.100-bookworm AS programs
RUN apt-get update && apt-get install --yes --no-install-recommends libclang1-14 libclang-common-14-dev
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/source/target --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --release --locked -p synapse-bin -p synapse-bin-backup \
    && cd target/release \
    && install --strip synapsed synapsectl wal-archive pitr-restore /

FROM debian:bookworm-slim AS authorities
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates

FROM debian:bookworm-slim
LABEL org.opencontainers.image.title=SynapseDB org.opencontainers.image.licenses=MIT
# 999 is the user of the postgres image, which has to read what is restored. A new volume gets the owner of its directory.
RUN groupadd --system --gid=999 synapse \
    && useradd --system --uid=999 --gid=999 --home-dir=/var/lib/synapse --shell=/usr/sbin/nologin synapse \
    && install -d -o 999 -g 999 -m 0750 /etc/synapse /var/lib/synapse /archive /authority /restore
# For archives in a cloud's bucket.
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=programs --chmod=755 synapsed synapsectl wal-archive pitr-restore /usr/local/bin/
COPY --chmod=755 docker/image/ /usr/local/bin/
USER 999:999
# Not 7403: it has no password, and `docker run -P` publishes these on all addresses.
EXPOSE 5000 5001 7401
HEALTHCHECK --interval=5s --timeout=5s --start-period=2m CMD ["synapsectl", "health"]
CMD ["synapse-node"]
