# The patterns of .dockerignore, and the ignore file of one Dockerfile.
# Source: moby/patternmatcher's tests; BuildKit's dockerfile_dockerignore_test.go; moby's TestBuildDockerignore*.
. "$COMPAT_DIR/dockerfile.sh"

add_files a.md keep.md sub/b.md sub/deep/c.o private/no private/yes '#name' 'a(b)+' rooted cleaned x1 xy
chmod 700 context/private
printf '%s\n' '#name' '*.md' '! keep.md' '**/*.o' private/ '!private/yes' 'a(b)+' ' /rooted ' ./sub/../cleaned 'x[0-9]' . \
  .dockerignore >context/.dockerignore
each_line built_files scratch <<'EOF'
COPY . /
COPY a.md /
EOF
printf '%s\n' '*' '!**/*.md' >Dockerfile.dockerignore
each_line built_files scratch <<<'COPY . /'
echo '!' >Dockerfile.dockerignore
each_line built_files scratch <<<'COPY . /'
