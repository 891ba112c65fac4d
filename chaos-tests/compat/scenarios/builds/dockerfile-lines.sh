# Continuations, comments, directives and the case of keywords.
# Source: BuildKit's parser/testfiles: continueIndent, continue-at-eof, escape*, trailing-backslash.
. "$COMPAT_DIR/dockerfile.sh"

built_config <<'EOF'
# Directives end at the first comment.
# escape=`
# syntax=no/such:frontend
  from	scratch
EnV joined=a\
b \
  # a comment \

  next=c#d
ENV path=C:\\dir\\
EN\
V split=keyword
ENV legacy two  words # and more
ENV last=1 \
EOF
built_config <<'EOF'
#  ESCAPE = `
# unknown=directive
FROM scratch
ENV path=C:\dir `
    price=`$5
EOF
