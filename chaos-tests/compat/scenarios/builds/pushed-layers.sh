# A push mounts the layer of a base image that only a build has pulled. A file of several archives is in its layer once.
# Source: moby's TestCrossRepositoryLayerPush, and ErrDuplicatePath of tar-split.
start_registry
quiet registry seed base
for text in first second; do
  echo $text >file
  ln file $text
  tar cf $text.tar file $text
  rm file
done
printf 'FROM %s/base\nADD first.tar second.tar /added/\n' $REGISTRY | build_image $REGISTRY/app
mentions 'mounted from \w+' docker push $REGISTRY/app

docker save $REGISTRY/app | tar x
layer=$(python3 -S -c 'import json; print(json.load(open("manifest.json"))[0]["Layers"][-1])')
tar xvf "$layer" | sort
grep . added/*
