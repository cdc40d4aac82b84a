# The image for test suites, which stands in for Cassandra's (docs/develop/containers.md). deploy/image/build makes its context.
FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir -p /data /root && mkdir -m 1777 /tmp && echo 'root:x:0:0::/root:/bin/sh' >/etc/passwd
COPY kula cqlsh entrypoint /bin/
# Compose files repeat the command of Cassandra's image, `cassandra -f`.
RUN ln -s entrypoint /bin/cassandra
COPY *.txt /
# The data of a test is thrown away, so no write waits for the disk. All clients come through one mapped port.
ENV PATH=/bin KULA_NODE_DATA=/data KULA_LISTEN_ADDRESS=0.0.0.0 KULA_NODE_THREADS=2 KULA_STORAGE_SYNC_MODE=periodic \
    KULA_STORAGE_AUTO_SNAPSHOT=off KULA_STORAGE_RESERVE=64MiB KULA_LISTEN_CONNECTIONS_PER_CLIENT=0
EXPOSE 7080 9042
HEALTHCHECK --interval=2s --start-period=1m CMD ["/bin/kula", "health"]
CMD ["/bin/entrypoint"]
