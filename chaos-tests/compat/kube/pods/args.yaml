apiVersion: v1
kind: Pod
metadata:
  name: args
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/print:1
      args: [two words, '', $HOME, '${HOME}', '{{.Task.ID}}', end]
