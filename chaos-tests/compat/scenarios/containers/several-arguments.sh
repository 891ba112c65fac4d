# A command with several containers handles all that exist, prints their names in order, and then fails.
# Source: TestStartMultipleContainers and TestInspectStopWhenNotFound in moby's integration-cli.
for name in one two; do quiet docker create --name $name --network none --init busybox sleep 300; done
for command in start pause unpause 'restart -t 0' 'update --cpu-shares 512' kill wait stop 'inspect -f {{.Name}}' rm; do
  echo "$command: $(docker $command two missing one | xargs; echo "exit ${PIPESTATUS[0]}")" | xargs
done
