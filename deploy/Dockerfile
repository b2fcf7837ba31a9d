# Built from the repository's root: docker build -f deploy/Dockerfile -t rookery:0.12.0 .

FROM rust:1.100-trixie AS build
WORKDIR /source
# Cargo features, such as otlp (traces).
ARG FEATURES=""
COPY . .
# No cache mounts: they need BuildKit, which Debian's Docker does not use by default.
RUN cargo build --release --locked --package rookery --features "$FEATURES" \
    && install -D --strip target/release/rookery /image/usr/local/bin/rookery \
    && rm -rf target \
    # Made here so that a new volume belongs to the user below.
    && install -d -o 10001 -g 10001 -m 0700 /image/var/lib/rookery

# The C library (of the same Debian as above), certificates of public authorities, time zones, and no shell.
FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=build /image /
USER 10001:10001
# The base image starts in a home directory that this user cannot enter.
WORKDIR /
ENV ROOKERY_DATA_DIR=/var/lib/rookery
# The API and ops listeners default to all interfaces. Unlike ROOKERY_LISTEN__API, this yields to a configuration file.
ENV ROOKERY_IN_CONTAINER=true
VOLUME /var/lib/rookery
EXPOSE 8883 8443 8080 8550
ENTRYPOINT ["/usr/local/bin/rookery"]
CMD ["serve"]
