# A UDP flow that began before its port was published reaches each container that publishes it.
# Source: moby/moby#44688.
flow() { lan python3 -ISc 'from socket import *
s = socket(AF_INET, SOCK_DGRAM); s.bind(("", 4000)); s.settimeout(1)
s.sendto(b"?", ("10.98.0.1", 5300)); print(s.recv(99).decode().strip())' >answer; }
box other -p 81:81; flow
box ca -p 5300:5300/udp; serve ca 5300; retry flow; cat answer
quiet docker stop -t 0 ca; flow; box filler; quiet docker start ca; serve ca 5300; retry flow; cat answer
