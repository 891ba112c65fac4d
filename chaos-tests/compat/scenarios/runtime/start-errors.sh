# The exit codes of a command that cannot be started.
# Source: moby TestRunNonExecutableCmd, TestRunNonExistingCmd and TestCmdCannotBeInvoked.
edit_image scripts 'printf "#!/missing\n" >bin/no-interpreter; echo "echo text" >bin/no-shebang; chmod +x bin/no-*; touch bin/plain'
mentions 'executable file not found' docker run --rm scripts missing
mentions 'no such file' docker run --rm scripts /missing
mentions 'permission denied' docker run --rm scripts /bin/plain
mentions 'executable file not found|permission denied' docker run --rm scripts plain
mentions '/etc' docker run --rm scripts /etc
mentions 'not a directory' docker run --rm scripts /bin/plain/x
