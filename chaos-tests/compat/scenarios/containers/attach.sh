# `attach` and `start -a` connect the standard streams and exit with the container's code.
# Source: TestStartAttachCorrectExitCode and TestAttachTTYWithoutStdin in moby's integration-cli.
quiet docker run -di --name box --network none busybox sh -c 'read line; echo "out $line"; echo "err $line" >&2; exit 5'
mkfifo input
exec 3<>input
echo first >&3
docker attach box <input 2>stderr
echo "exit $? $(cat stderr)"
echo second >&3
docker start -ai box <input 2>stderr
echo "exit $? $(cat stderr)"
echo piped | docker run --rm -i --network none busybox cat
docker run --rm -a stderr --network none busybox sh -c 'echo out; echo err >&2' 2>&1
echo text | docker run --rm -it --network none busybox true
echo "exit $?"
