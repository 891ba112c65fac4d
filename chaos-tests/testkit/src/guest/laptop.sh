# Fills the current directory with an SSH key and the program `laptop`, which runs a command in the network namespace $0.
mkdir bin
ssh-keygen -q -t ed25519 -N '' -f key

cat >ssh_config <<END
IdentityFile $PWD/key
IdentitiesOnly yes
UserKnownHostsFile $PWD/known_hosts
StrictHostKeyChecking accept-new
LogLevel ERROR
Host one
  HostName 10.77.0.1
Host two
  HostName 10.77.0.2
Host three
  HostName 10.77.0.3
END

# ssh does not look for its configuration in $HOME.
cat >bin/ssh <<END
#!/bin/sh
exec $(command -v ssh) -F $PWD/ssh_config "\$@"
END

cat >laptop <<END
#!/bin/sh
exec nsenter --net=$0 env -i HOME=$PWD PATH="$PWD/bin:\$PATH" TERM="\$TERM" "\$@"
END
chmod +x bin/ssh laptop
