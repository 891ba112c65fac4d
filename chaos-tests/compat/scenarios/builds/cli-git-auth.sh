# The secrets GIT_AUTH_TOKEN and GIT_AUTH_HEADER authenticate Git contexts and ADD. A secret for the host comes first.
# Source: source/git/source.go of BuildKit, and the default context of docker/build-push-action.
git init -q -b main private.git
printf 'FROM scratch\nCOPY . /\n' >private.git/Dockerfile
git -C private.git add .
git -C private.git -c user.name=a -c user.email=a@example.com commit -qm first
python3 "$COMPAT_DIR/scenarios/builds/git-server.py" 2>/dev/null &
retry curl -s http://127.0.0.1:8000
url=http://127.0.0.1:8000/private.git
export TOKEN=hunter2 HEADER='Bearer hunter2' WRONG=wrong

files() {
  rm -rf out
  if docker build --progress plain -o out "$@" >>log 2>&1; then ls out | xargs; else echo fails; fi
}

files $url
files --secret id=GIT_AUTH_TOKEN.example.com,env=TOKEN $url
files --secret id=GIT_AUTH_TOKEN,env=TOKEN $url#refs/heads/main
files --secret id=GIT_AUTH_HEADER,env=HEADER --build-context source=$url - <<<$'FROM scratch\nCOPY --from=source / /'
files --secret id=GIT_AUTH_HEADER,env=WRONG --secret id=GIT_AUTH_TOKEN.127.0.0.1:8000,env=TOKEN - <<EOF
FROM scratch
ADD --keep-git-dir=true $url /
EOF
grep -rl -e hunter2 -e "$(printf x-access-token:hunter2 | base64)" out log "$HOST_DIR/daemon.log"
cat log >&2
