# HOME comes from the user's passwd entry, unless it is set and not empty.
# Source: runc tests/integration/env.bats.
for options in '-u www-data' '-u 999:1' '-u 1234' '-u 33 -e HOME=' '-u 33 -e HOME=/own'; do
  echo "$options: $(docker run --rm $options busybox sh -c 'echo $HOME')"
done
