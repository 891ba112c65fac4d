# `inspect` shows the container's settings merged with those of its image.
# Source: TestCreateArgs, TestCreateLabelFromImage and TestCreateUnsetEntrypoint in moby's integration-cli.
build_image app <<'EOF'
FROM busybox
ENV A=image B=image
LABEL a=image b=image
EXPOSE 80
VOLUME /data
WORKDIR /srv
USER 33
STOPSIGNAL SIGQUIT
HEALTHCHECK --interval=1m --retries=2 CMD true
ENTRYPOINT ["echo", "entry"]
CMD ["cmd"]
EOF
show() {
  docker inspect -f '{{.Path}} {{json .Args}}
{{with .Config}}{{json .Entrypoint}} {{json .Cmd}} {{.Image}} {{.User}} {{.WorkingDir}} {{.StopSignal}}
{{json .Labels}} {{json .ExposedPorts}} {{json .Volumes}}
{{json .Healthcheck}}
{{.AttachStdin}} {{.AttachStdout}} {{.AttachStderr}} {{.Tty}} {{.OpenStdin}} {{.StdinOnce}}{{end}}' "$1"
  docker inspect -f '{{range .Config.Env}}{{println .}}{{end}}' "$1" | sort | xargs
}
show "$(docker create app)"
show "$(docker create -it -e B=own -l b=own --expose 53/udp -v /own -u 0 -w /tmp --health-timeout 5s app arg 'two words')"
show "$(docker create --entrypoint '' --no-healthcheck -a stderr app ls)"
