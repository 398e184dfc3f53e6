# From the repository's root:
#   docker build -f shell-tokio/packaging/Dockerfile -t mews .
#   docker run -v mews:/var/lib/mews -p 3900:3900 -p 127.0.0.1:3903:3903 mews
#
# Two static programs, an empty directory, and the certificates that they trust for webhooks and ACME: no shell, no library.

FROM rust:1.100-slim AS build
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates gcc libc6-dev python3
WORKDIR /src
COPY . .
# With a target named, the flags are for the programs and not for what runs while they are built.
RUN target="$(rustc --print host-tuple)" \
    && cargo build --config shell-tokio/packaging/static.toml --profile dist --locked --target "$target" --bin mewsd --bin mews \
    && mkdir -p /out/var/lib/mews /out/etc/ssl/certs /out/usr/share/doc/mews \
    && cp LICENSE-MIT LICENSE-APACHE /out/usr/share/doc/mews/ \
    && shell-tokio/packaging/notices.py > /out/usr/share/doc/mews/NOTICES.txt \
    && cp /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ \
    && cp "target/$target/dist/mewsd" "target/$target/dist/mews" /out/

FROM scratch
COPY --from=build --chown=65532:65532 /out/ /
USER 65532:65532
# Docker's default, and the root for `docker exec NAME mews`.
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/
# An empty volume gets a new store. That is wrong in a cluster, so `mews node invite` asks for `false`.
ENV MEWS_CREATE_STORE=true
VOLUME /var/lib/mews
# S3 and websites. Other nodes (3901) and the console (3903) are let in by name: `-p 127.0.0.1:3903:3903`.
EXPOSE 3900 3902
# The admin token is in the volume; with `serve`, in MEWS_ADMIN_TOKEN.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["/mews", "--dir", "/var/lib/mews", "health", "-q", "--serving"]
ENTRYPOINT ["/mewsd"]
# The addresses are defaults, which /var/lib/mews/mews.toml may override.
CMD ["quickstart", "--dir", "/var/lib/mews", "--prefer-config", "--s3-addr", "0.0.0.0:3900", "--rpc-addr", "0.0.0.0:3901", "--web-addr", "0.0.0.0:3902", "--admin-addr", "0.0.0.0:3903"]
