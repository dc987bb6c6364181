# In the root of a checkout: docker build -f deploy/docker/Dockerfile -t redoubt:0.4.0 .
FROM golang:1.27 AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /out/ \
    ./cmd/redoubt-server ./cmd/redoubt-cluster

FROM debian:stable-slim
RUN groupadd --gid 7000 redoubt && useradd --uid 7000 --gid 7000 --no-create-home redoubt && \
    install -d -o redoubt -g redoubt /data
COPY --from=build /out/ /usr/local/bin/
COPY deploy/docker/entrypoint.sh /usr/local/bin/
# A number, so that Kubernetes can tell that it is not root.
USER 7000:7000
VOLUME /data
WORKDIR /data
# Cluster clients, the standalone port, the console and metrics, and the bus.
EXPOSE 7000 7100 7300 17000
ENTRYPOINT ["entrypoint.sh"]
