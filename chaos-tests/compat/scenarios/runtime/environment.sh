# The variables of the command: Docker's defaults, overridden by the image and then by the container.
# Source: moby TestRunEnvironment and TestRunEnvironmentOverride.
edit_image vars true -c 'ENV Z=image B=image'
docker run --rm -h name -e Y=1 -e B=own -e EMPTY= -e 'LINES=a
b' vars env | sort
docker run --rm -h name -e PATH=/bin -e HOSTNAME=other -e HOME=/own -e Z vars env | sort
