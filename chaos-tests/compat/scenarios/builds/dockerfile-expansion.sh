# Quotes, escapes and variables in arguments.
# Source: BuildKit's shell/envVarTest and lex_test.go; moby's TestBuildEnvUsage2.
. "$COMPAT_DIR/dockerfile.sh"

built_config <<'EOF'
FROM scratch
ENV v=one.two.three empty= größe=9
ENV single='$v\n' double="$v\n\"\$" bare=a\ b\n mixed=a"b c"'d e' percent=%s
ENV default=${none:-a}${empty:-b}${empty-c}${none-d} other=${v:+a}${empty:+b}${empty+c}${none+d}
ENV nested=${none:-${none:-$v}} required=${v:?}${empty?} lone=$.$ unicode=$größe
ENV positional=a$1b$123c${2}d${3:-e} special=a$$b$@c${*}d${?:-e}
ENV open=${none:-{x} json=${v:-{}} quoted=${none:-"a}b"} escaped=${none:-\${v}z}
ENV prefix=${v#*.},${v##*.} suffix=${v%.*},${v%%.*} quotedpattern=${v#"one"}${v%'three'}
ENV deep=${a:-${a:-${a:-${a:-${a:-${a:-${a:-${a:-${a:-${a:-end}}}}}}}}}}
ENV v=new old=$v
ENV ${v}_name=x "quoted name"=y a.b-c=z equals==a=b
EOF
each_line built_config scratch <<'EOF'
ENV v=a.b.c\nENV first=${v/./-} all=${v//./-}
LABEL $none=1
EOF
