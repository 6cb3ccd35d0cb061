# One broker with tiered storage, and SeaweedFS as its S3 server. The keys are examples, and only the broker is published.
#   docker compose -f deploy/compose/tiered.yml up -d
#   vltava topics create events --config remote.storage.enable=true --config local.retention.ms=60000
#   vltava topics list --sizes
# The web console is at http://localhost:9644. There is no login, so only this machine reaches the ports.

services:
  store:
    image: chrislusf/seaweedfs:4.18
    command: server -dir=/data -s3 -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=64
    environment:
      AWS_ACCESS_KEY_ID: &key-id example-key-id
      AWS_SECRET_ACCESS_KEY: &secret example-secret-key
    volumes: ["store:/data"]

  bucket:
    image: chrislusf/seaweedfs:4.18
    depends_on: [store]
    entrypoint:
      - sh
      - -c
      - >-
        until printf 's3.bucket.create -name history\ns3.bucket.list\n' | weed shell -master store:9333 | grep 'history.*size';
        do sleep 1; done

  # It serves at once, and uploads as soon as the bucket exists.
  broker:
    image: vltava
    restart: unless-stopped
    stop_grace_period: 40s
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    environment:
      KAFKA_VLTAVA_HTTP_LISTENER: 0.0.0.0:9644
      KAFKA_VLTAVA_CONSOLE_ENABLE: "true"
      KAFKA_REMOTE_LOG_STORAGE_SYSTEM_ENABLE: "true"
      KAFKA_VLTAVA_REMOTE_STORAGE_URL: s3://history/vltava
      KAFKA_VLTAVA_REMOTE_STORAGE_ENDPOINT: http://store:8333
      KAFKA_VLTAVA_REMOTE_STORAGE_ACCESS_KEY_ID: *key-id
      KAFKA_VLTAVA_REMOTE_STORAGE_SECRET_ACCESS_KEY: *secret
      # Short, so that uploads can be watched. Keep the defaults where requests cost money.
      KAFKA_VLTAVA_REMOTE_STORAGE_UPLOAD_INTERVAL_MS: 2000
      KAFKA_REMOTE_LOG_MANAGER_TASK_INTERVAL_MS: 1000
    volumes: ["broker:/var/lib/vltava"]

volumes:
  store:
  broker:
