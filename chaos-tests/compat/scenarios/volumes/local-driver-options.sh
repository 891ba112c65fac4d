# A volume with driver options is mounted while containers use it. A bound directory is populated at create.
# Source: the docker volume create reference, "Driver-specific options".
edit_image full 'mkdir a b; touch a/image b/image; chown 5:6 a b'
mkdir host
quiet docker volume create -o type=none -o o=bind -o "device=$PWD/host" bound
quiet docker volume create -o type=tmpfs -o device=tmpfs -o o=size=1m,uid=7,mode=770 memory
quiet docker create --name box -v bound:/a -v memory:/b full sh -c 'find /a /b | xargs stat -c "%n %u %a"'
ls host
rm host/image
docker start -a box
quiet docker volume create -o type=none -o o=bind -o "device=$PWD/missing" broken
status docker run --rm -v broken:/a full true
