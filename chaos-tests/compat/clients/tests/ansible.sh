# The second run of a playbook that creates objects of every kind changes nothing.
play() {
  LC_ALL=C.UTF-8 ANSIBLE_COLLECTIONS_PATH=$TOOLS "$TOOLS/venv/bin/ansible-playbook" --diff "$CLIENTS_DIR/tests/ansible.yml"
}

play
play | tee second
grep -E 'changed=0 .*failed=0 ' second
