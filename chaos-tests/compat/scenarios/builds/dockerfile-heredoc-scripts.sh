# Heredocs in RUN.
# Source: BuildKit's testRunBasicHeredoc, testRunShebangHeredoc, testRunComplexHeredoc and parser_heredoc_test.go.
. "$COMPAT_DIR/dockerfile.sh"

built_log <<'EOF'
FROM busybox
ARG v=value
RUN <<END
false
own=shell
echo $v $own >>/log
END
RUN <<END
#!/bin/awk -f
BEGIN { print "awk" >>"/log" }
END
RUN cat <<A >>/log && cat 3<<-'B' <&3 >>/log
#! $v
A
	$v
	B
RUN echo "<<no" '<<no' $((1<<2)) >>/log
EOF
