# A port that is published separately on 0.0.0.0 and on [::] works after a restart.
# Source: containers/netavark#1129.
quiet docker network create net
box web --network net -p 0.0.0.0:9090:80 -p '[::]:9090:80'
quiet docker restart -t 0 web
docker port web | sort
serve web
ask lan 10.98.0.1 9090
ask host 127.0.0.1 9090 | sed 's/ saw.*//'
