# deploy/static && docker build -f deploy/image/Dockerfile -t kula:0.6.0 target/static
# An image without a shell cannot run mkdir, so this stage makes the directory.
FROM scratch AS directory
WORKDIR /data

FROM scratch
# A new volume takes the owner of this directory.
COPY --from=directory --chown=65532:65532 /data /data
# deploy/image/build puts the licences beside the binary.
COPY kula *.txt /
USER 65532:65532
ENV PATH=/ KULA_NODE_DATA=/data KULA_LOG_FORMAT=json
# Peers, HTTP, CQL.
EXPOSE 7000 7080 9042
# A node is not ready while it replays its commit log.
HEALTHCHECK --interval=5s --timeout=12s --start-period=5m CMD ["/kula", "health"]
ENTRYPOINT ["/kula"]
CMD ["node"]
