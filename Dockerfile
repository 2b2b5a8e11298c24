# The images of the storage node (--target node) and of the operator (--target operator).
#
# Nothing is compiled here: the build context holds the finished binaries, so that the same files
# that were tested are shipped. `e2e/lab/image` makes the context and the base. `lib/` holds what the node
# was linked with beyond the base: the C++ runtime library, and for tests RocksDB. The base needs the
# C runtime libraries and the CA certificates; a shell is neither needed nor wanted. There is no default: a
# tag says something else every week, so name another base by its digest.
# The programs run as any user, on a read-only root file system; the node writes to its data
# directory only.
ARG BASE

FROM ${BASE} AS annulus
LABEL org.opencontainers.image.vendor="Annulus" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY licences/ /usr/share/doc/annulus/
USER 65532:65532

FROM annulus AS node
ARG VERSION=dev
LABEL org.opencontainers.image.title="annulus-node" \
      org.opencontainers.image.description="Storage node of the Annulus key-value store" \
      org.opencontainers.image.version="${VERSION}"
COPY lib/ /usr/lib/
# They come before older ones that another base may have.
ENV LD_LIBRARY_PATH=/usr/lib
COPY annulus-node /usr/bin/annulus-node
# For backups, and for people: `kubectl exec POD -- annulus status`.
COPY annulus /usr/bin/annulus
EXPOSE 9600 9601 9602 9603 9604 9605 9606
ENTRYPOINT ["/usr/bin/annulus-node"]

FROM annulus AS operator
ARG VERSION=dev
LABEL org.opencontainers.image.title="annulus-operator" \
      org.opencontainers.image.description="Kubernetes operator of the Annulus key-value store" \
      org.opencontainers.image.version="${VERSION}"
COPY annulus-operator /usr/bin/annulus-operator
ENTRYPOINT ["/usr/bin/annulus-operator"]
