name: blog
services:
  app:
    image: busybox:1.37
    command: [sh, -c, "trap exit TERM; seq 5000 >/content/posts; echo blog started; sleep 86400 & wait"]
    volumes: ["content:/content"]
volumes:
  content:
