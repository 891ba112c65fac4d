# usage: perl probe.pl FIRST_PORT LAST_PORT
# Exits once each port of the guest has answered an HTTP request. It waits for one port at a time and starts no
# processes, so it takes little CPU time from the engine. Perl is part of every Debian system.
use strict;
use Socket;

my $address = inet_aton('10.77.0.1');
$SIG{PIPE} = 'IGNORE';
alarm 120;

sub answers {
    my ($port) = @_;
    socket(my $socket, AF_INET, SOCK_STREAM, 0) or die "cannot create a socket: $!";

    # Without timeouts, a packet that is lost while the network is set up would add a second.
    setsockopt($socket, SOL_SOCKET, SO_SNDTIMEO, pack('l!l!', 0, 20_000));
    setsockopt($socket, SOL_SOCKET, SO_RCVTIMEO, pack('l!l!', 0, 200_000));
    connect($socket, pack_sockaddr_in($port, $address)) or return 0;

    syswrite($socket, "GET /hostname HTTP/1.0\r\n\r\n");
    sysread($socket, my $reply, 4096);
    return $reply =~ m{^HTTP/1\.\d 200};
}

for my $port ($ARGV[0] .. $ARGV[1]) {
    select(undef, undef, undef, 0.01) until answers($port);
}
