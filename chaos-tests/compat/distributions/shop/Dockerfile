FROM scratch
ADD busybox.tar /
ARG RELEASE
RUN mkdir /site && echo "$RELEASE" >/site/index.html
CMD ["httpd", "-f", "-h", "/site"]
