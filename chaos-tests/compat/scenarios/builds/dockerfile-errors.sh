# Invalid Dockerfiles fail.
# Source: BuildKit's instructions/parse_test.go, parser/testfiles-negative, errors_test.go and testMountInvalid.
. "$COMPAT_DIR/dockerfile.sh"

add_files file dir/file
each_line try_build scratch <<'EOF'
CMD ["sleep", 1]
HEALTHCHECK CMD []
VOLUME []
ENV a
ENV a="open
ENV a=${b:=c}
ARG a=${b:?}
EXPOSE 80/icmp
STOPSIGNAL NONE
ONBUILD FROM busybox
COPY file
COPY missing /
COPY --from=0 file /
COPY file <<END\nEND
COPY file /x\nCOPY dir /x
COPY file /x\nWORKDIR /x
EOF
