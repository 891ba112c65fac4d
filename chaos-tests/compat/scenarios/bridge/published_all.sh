# -P publishes the ports of EXPOSE and --expose, except for those that -p publishes.
# Source: containerd/nerdctl#5036.
edit_image server true -c 'EXPOSE 80 53/udp'
quiet docker run -d --name web -P --expose 7000-7001 -p 8080:80 server sleep 300
docker port web | grep -F 0.0.0.0 | sed -E 's/:[0-9]{5}$/:ephemeral/' | sort
serve web 7001
ask lan 10.98.0.1 "$(docker port web 7001 | sed -n '1s/.*://p')" | sed 's/.*: //'
