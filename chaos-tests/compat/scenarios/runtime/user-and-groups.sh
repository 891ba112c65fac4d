# The forms of --user and --group-add.
# Source: moby TestExecUser and TestRunGroupAdd.
edit_image users 'echo audio:x:29:www-data,root >>etc/group; echo staff:x:50: >>etc/group'
quiet docker run -d --name box --group-add staff --group-add 777 users sleep 300
ids='echo $(id -u):$(id -g) $(tr -s " \t" "\n" </proc/self/status | sed -n "/^Groups/,/^N/p" | grep "^[0-9]" | sort -nu)'
docker exec box sh -c "$ids"
for user in www-data 33 www-data:staff 33:1 1234 :staff www-data: 0:0; do echo "$user $(docker exec -u $user box sh -c "$ids")"; done
