# Holdline's container image: the binary, its shared libraries and CA certificates. It has no shell.
# `make image` assembles the build context (see ./build), so the build needs no base image and no registry.
FROM scratch
COPY root /
# A new named volume inherits the owner of this directory.
COPY --chown=65532:65532 data /var/lib

ARG VERSION
LABEL org.opencontainers.image.title="Holdline" \
      org.opencontainers.image.description="A clustered SIP switch and media relay that keeps calls up when a node fails" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.licenses="Apache-2.0"

USER 65532:65532
ENV PATH=/usr/bin
# Makes glibc return the memory that RocksDB frees, as in holdline.service.
ENV GLIBC_TUNABLES=glibc.malloc.arena_max=2:glibc.malloc.mmap_threshold=131072
# The node writes only here, so the root file system can be read-only.
VOLUME /var/lib/holdline
# SIP, SIP over TLS, the cluster port, and the admin port.
# Relayed media also needs UDP 16384-32767. That range is too large to publish, so use the host's network.
EXPOSE 5060/udp 5060/tcp 5061/tcp 7060/tcp 7060/udp 8060/tcp
HEALTHCHECK --interval=5s --start-period=60s CMD ["/usr/bin/holdline", "healthcheck"]
ENTRYPOINT ["/usr/bin/holdline"]
CMD ["node"]
