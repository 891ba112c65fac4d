# `logs --details` shows the selected labels and variables, without those that the container unsets.
# Source: TestLogsWithDetails in moby's integration-cli.
build_image app <<'EOF'
FROM busybox
ENV KEPT=image UNSET=image
LABEL from=image
EOF
quiet docker run --name box --network none -e UNSET -e 'OWN=a b,c' -l tier=web --log-opt labels=tier,from \
  --log-opt env=KEPT,UNSET,OWN,MISSING app echo line
docker logs --details box
docker logs box
