#!/bin/sh
# rclone with its defaults and the settings of docs/operate/recordings.md. It works in $HOME.
set -eux
export RCLONE_S3_PROVIDER=Other RCLONE_S3_ENV_AUTH=true
export RCLONE_S3_ENDPOINT="$AWS_ENDPOINT_URL" RCLONE_CA_CERT="$AWS_CA_BUNDLE"
unset AWS_CA_BUNDLE
# A repeated request would hide a failure.
export RCLONE_RETRIES=1 RCLONE_LOW_LEVEL_RETRIES=1
remote=:s3:recordings/rclone

cd "$HOME"
mkdir -p calls/2027
seq 1 99999 | head -c 300000 >"calls/2027/+41 44 ä.wav"
seq 100000 199999 | head -c 70000 >calls/changed.wav
: >calls/empty.wav
echo gone >calls/gone.wav
rclone sync calls $remote
rclone check calls $remote

echo more >>calls/changed.wav
rm calls/gone.wav
# For a new time alone, rclone copies the object onto itself.
touch -d 2020-01-01 calls/empty.wav
rclone sync calls $remote
rclone check --download calls $remote

rclone move $remote $remote-moved
[ -z "$(rclone lsf -R --files-only $remote)" ]
rclone copy $remote-moved back
diff -r calls back
[ "$(stat -c %Y back/empty.wav)" = "$(stat -c %Y calls/empty.wav)" ]
