# `commit`, `export`, `import`, `save` and `load` keep files, settings and names.
# Source: moby's integration/image/{save,commit}_test.go, integration-cli/docker_cli_{commit,import,save_load}_test.go.
settings() { docker image inspect "$1" | jq -Sc '.[0] | [.Author // "", .Comment, (.Config | del(.Hostname, .Image, .AttachStdout, .AttachStderr) | with_entries(select(.value | . and . != "" and . != {} and . != [])))]'; }
quiet docker run --name source --network none -e A=1 -l a=b -v /data -w /tmp --expose 80 busybox \
  sh -c 'echo x >a; ln a b; touch /data/hidden; rm /bin/vi'
docker commit -a me -m note source app:1
settings app:1
quiet docker commit -c 'ENV A=2 B=$A' -c 'ENTRYPOINT ["env"]' -c 'WORKDIR sub' -c 'EXPOSE 53/udp' source app:2
settings app:2
status docker commit -c 'RUN true' source invalid
status docker commit source Invalid
docker run --rm --network none app:1 sh -c 'stat -c %h b; ls /data /bin/vi'

echo '# export and import'
quiet docker export -o root.tar source
tar tf root.tar | grep -E '^(tmp|data)/'
docker import -c 'CMD echo hi' -c 'USER 5' root.tar flat
settings flat
quiet docker import -m note - flat:2 <root.tar
docker history --format '{{.Comment}}' flat:2
status docker import missing.tar

echo '# save and load'
id=$(docker inspect -f '{{.Id}}' app:1)
for names in app app:1 'app:1 app:1 flat:2' "$id"; do docker save $names | tar xO manifest.json | jq -c 'map(.RepoTags) | sort'; done
quiet docker save -o app.tar app
tar tf app.tar | grep -v ^blobs | sort
tar xOf app.tar repositories | jq -Sc .
tar xOf app.tar index.json | jq -Sc '.manifests | map(.annotations) | sort'
status docker save -o partial.tar app missing
ls partial.tar
docker save "$id" | docker load -q
quiet docker rmi app:1 app:2
head -c 100000 app.tar | status docker load
docker images -q app
docker load -qi app.tar | sort
[ "$(docker inspect -f '{{.Id}}' app:1)" = "$id" ] || echo 'the ID has changed'

echo '# an archive may omit the layers that the daemon has'
mkdir thin
tar xf app.tar -C thin
rm thin/{index.json,oci-layout}
: >"thin/$(jq -r '.[0].Layers[0]' thin/manifest.json)"
tar c -C thin . | docker load -q | sort
