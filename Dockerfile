# docker build -t raftkv:0.3.0 .
FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --profile dist --locked --bin server --bin kvctl
RUN packaging/image/root target/dist /image

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/bin RAFTKV_CONFIG=/etc/raftkv/raftkv.toml
USER 10001:10001
VOLUME /var/lib/raftkv
EXPOSE 7001 8080
ENTRYPOINT ["raftkv"]
