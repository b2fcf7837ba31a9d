# syntax=docker/dockerfile:1
# Built from the repository's root: docker build -f deploy/Dockerfile -t rookery:0.5.0 .

FROM rust:1.95-trixie AS build
WORKDIR /source
# Cargo features, such as otlp (traces).
ARG FEATURES=""
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release --locked --package rookery --features "$FEATURES" \
    && install -D --strip target/release/rookery /image/usr/local/bin/rookery \
    # Made here so that a new volume belongs to the user below.
    && install -d -o 10001 -g 10001 -m 0700 /image/var/lib/rookery

# The C library (of the same Debian as above), certificates of public authorities, time zones, and no shell.
FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=build /image /
USER 10001:10001
# The base image starts in a home directory that this user cannot enter.
WORKDIR /
ENV ROOKERY_DATA_DIR=/var/lib/rookery
VOLUME /var/lib/rookery
EXPOSE 8883 8443 8080 8550
ENTRYPOINT ["/usr/local/bin/rookery"]
CMD ["serve", "--api", "0.0.0.0:8443", "--ops", "0.0.0.0:8080"]
