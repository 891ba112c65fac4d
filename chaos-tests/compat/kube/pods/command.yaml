apiVersion: v1
kind: Pod
metadata:
  name: command
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/print:1
      command: [sh, -c, 'echo "$0 $# $PWD"; echo end']
      workingDir: /tmp
