# Every port without a host port gets a different one.
# Source: containerd/nerdctl#2537.
box one -p :80 -p 90
box two -p :80 -p 90
for name in one two; do docker port $name; done | sed 's/.*://' | sort -u | wc -l
serve two 90
ask lan 10.98.0.1 "$(docker port two 90 | sed -n '1s/.*://p')" | sed 's/.*: //'
