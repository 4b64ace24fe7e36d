# docker build -t raftkv:0.8.0 .
# docker build -t raftkv-etcd:0.8.0 --target etcd .
FROM rust:1.95-bookworm AS build
RUN rustup component add llvm-tools
WORKDIR /source
COPY . .
RUN packaging/compile server kvctl
# The image also gets the certificate authorities of this stage.
RUN packaging/image/root target/packaged /image

# Replaces the image of etcd, which runs as root. kubeadm's keys and data belong to root.
FROM scratch AS etcd
COPY --from=build /image /
ENV PATH=/usr/bin
EXPOSE 2379 2380
CMD ["etcd"]

FROM scratch
COPY --from=build /image /
ENV PATH=/usr/bin RAFTKV_CONFIG=/etc/raftkv/raftkv.toml
USER 10001:10001
VOLUME /var/lib/raftkv
EXPOSE 7001 8080
ENTRYPOINT ["raftkv"]
