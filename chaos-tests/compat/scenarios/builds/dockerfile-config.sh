# Instructions that only change the image's settings.
# Source: BuildKit's testExposeExpansion, testLabels and parser/testfiles/health; moby's TestBuildExpose* and
# TestBuildVolume*.
. "$COMPAT_DIR/dockerfile.sh"

built_config --label b=flag <<'EOF'
FROM scratch
ARG ports="81 82/udp" none signal=usr1
EXPOSE 80/TCP $ports $none 90-91 8080:83 127.0.0.1:1:84/sctp "85" 086
VOLUME /a relative /slash/
VOLUME [" /padded ", "/$signal"]
VOLUME [/unquoted]
LABEL a=1 b=2 "c d"="" a=3
LABEL legacy some text
STOPSIGNAL $signal
HEALTHCHECK --interval=1m30s --timeout= --start-period=0 --retries=0 cmd test $none
USER app
USER $none
MAINTAINER A "B" <$none>
WORKDIR /srv
WORKDIR $none
WORKDIR "my app"/x/..
EOF
each_line built_config scratch <<'EOF'
HEALTHCHECK --interval=5s NONE\nWORKDIR /app/\nUSER app # comment\nSTOPSIGNAL SIGRTMIN+3
EOF
