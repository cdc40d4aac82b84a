# deploy/static && docker build -f deploy/image/Dockerfile -t kula:0.3.0 target/static
FROM scratch
COPY kula /kula
USER 65532:65532
ENV KULA_NODE_DATA=/data KULA_LOG_FORMAT=json
# Peers, HTTP, CQL.
EXPOSE 7000 7080 9042
ENTRYPOINT ["/kula"]
CMD ["node"]
