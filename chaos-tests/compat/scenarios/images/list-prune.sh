# `images`, `history` and `image prune` filter, sort and format.
# Source: moby's integration/image/{list,prune}_test.go, docker/cli's cli/command/image tests.
quiet docker image prune -f
PYTHONPATH=$COMPAT_DIR/scenarios/images python3 -B - <<'PY'
from archives import *

for year, name in enumerate(["new", "old", "team/app", "new"], 2001):
    layer = entry("f", bytes(year)) + END
    created = f"{year}-01-01T00:00:00Z"
    history = [
        {"created": created, "created_by": "COPY\t" + "long " * 12, "comment": "note"},
        {"created": created, "created_by": "LABEL", "empty_layer": True},
    ]
    load(saved(name, config([layer], created=created, history=history, config={"Labels": {"year": str(year)}}), [layer]))
PY
docker tag old old:2
list() { echo "$*:" $(docker images -a --format '{{.Repository}}:{{.Tag}}' "$@" || echo refused); }
list
for name in old old:2 'o*' '*/*' '*:2' '[n-o]??' app; do list "$name"; done
for filter in dangling=true dangling=false dangling=1 dangling=maybe label=year label=year=2002 before=team/app since=old \
  since=missing until=2002-06-01 unknown=1; do list -f $filter; done
list -f reference=new -f reference=old:2
list -f label=year=2002 -f label=year=2003
docker images -q old:2
docker images --no-trunc --digests --format 'table {{.Tag}}\t{{.Digest}}\t{{.CreatedAt}}\t{{.ID}}' new
docker images --format json new | jq -c '{ID, Repository, Tag, Digest}'
docker history --human=false --format 'table {{.ID}}\t{{.CreatedSince}}\t{{.CreatedBy}}\t{{.Comment}}' new
docker history -q new
docker history --no-trunc --format '{{.ID}} {{.CreatedAt}} {{.CreatedBy}}' new
docker image inspect new | jq -c '.[0] | {RepoTags, RepoDigests, Comment, Created}'

echo '# prune'
prune() { docker image prune -f "$@" | grep -i untagged | sort && list; }
prune --filter label=year=2002
prune
quiet docker create team/app true
prune -a --filter until=2003-06-01
prune -a --filter label=year --filter 'label!=year=2004'
