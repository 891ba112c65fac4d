# References to stages and images.
# Source: BuildKit's dockerfile_multistage_test.go, testWorkdirCopyIgnoreRelative and testNamedImageContextScratch.
. "$COMPAT_DIR/dockerfile.sh"

add_files file
built_files <<'EOF'
FROM scratch AS First.stage_1
WORKDIR /work
COPY file /
FROM scratch AS empty
FROM --platform= scratch
COPY --from=fIRST.stage_1 file by-name
COPY --from=0 file by-number
COPY --from= file from-context
COPY --from=busybox /bin/busybox from-image
COPY --from=empty / /empty
COPY --from=scratch / /scratch
EOF
printf 'FROM base\nCOPY file /\n' | built_files --build-context base=docker-image://scratch
