# A drop-in replacement for the Redis or Valkey image: docker build --tag larder --file examples/Dockerfile .

FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --profile dist --locked --features otel

FROM debian:bookworm-slim
# Health checks call redis-cli.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends redis-tools \
    && rm -rf /var/lib/apt/lists/*
COPY --from=build /source/target/dist/larder /usr/local/bin/larder
# Other containers can connect without a password, as with Redis's image.
ENV LARDER_PROTECTED_MODE=no
WORKDIR /data
VOLUME /data
EXPOSE 6379
ENTRYPOINT ["larder"]
