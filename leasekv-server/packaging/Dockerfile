# From the top of the repository: docker build -f leasekv-server/packaging/Dockerfile -t leasekv .
FROM rust:1-bookworm AS build
# If this fails, build-server says so, and builds without a profile.
RUN rustup component add llvm-tools || true
WORKDIR /source
COPY . .
RUN program=$(leasekv-server/packaging/build-server) && cp "$program" /leasekv-server

FROM debian:bookworm-slim
# `import rediss://...` needs the public authorities.
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates && rm -r /var/lib/apt/lists/*
RUN useradd --system --uid 999 --user-group leasekv && install -d -o leasekv -g leasekv /data
COPY --from=build /leasekv-server /usr/bin/
COPY LICENSE leasekv-server/NOTICES.txt /usr/share/doc/leasekv-server/
# Options after the image's name override this file.
RUN mkdir /etc/leasekv && printf 'data = /data\nlisten = 0.0.0.0:6379\n' >/etc/leasekv/server.conf
USER 999
VOLUME /data
# 6380 is for applications with a plain URL, 6379 for members and for cluster and Sentinel clients.
EXPOSE 6380 6379
ENTRYPOINT ["leasekv-server", "--config", "/etc/leasekv/server.conf"]
# Options after the image's name replace this one, so containers that choose their own ports get no other.
CMD ["--listen-standalone", "0.0.0.0:6380"]
