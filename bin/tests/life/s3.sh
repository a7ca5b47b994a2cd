# An S3 server. $WEED is the program of SeaweedFS.
export AWS_ACCESS_KEY_ID=synapse AWS_SECRET_ACCESS_KEY=synapse-secret
mkdir weed
"$WEED" server -dir=weed -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.port="$(port 9 1)" -volume.port="$(port 9 2)" -filer.port="$(port 9 3)" \
  -s3 -s3.port="$(port 9 4)" -s3.port.iceberg=0 -master.volumeSizeLimitMB=256 -volume.max=100 >weed.log 2>&1 &
make_bucket() { echo 's3.bucket.create -name backups' | timeout 10 "$WEED" shell -master="127.0.0.1:$(port 9 1)"; }
soon says 'created bucket' make_bucket
soon bash -c ": </dev/tcp/127.0.0.1/$(port 9 4)"
STORE="s3://backups/shop?endpoint=http://127.0.0.1:$(port 9 4)&region=us-east-1"
