FROM vltava:shell AS postgres
COPY postgres /
USER 0
RUN mkdir -p /var/run/postgresql /var/lib/postgresql/data && chown 1000:1000 /var/run/postgresql /var/lib/postgresql/data
USER 1000:1000
ENV PATH=@SERVER@/bin:/usr/local/bin:/bin PGDATA=/var/lib/postgresql/data
HEALTHCHECK NONE
STOPSIGNAL SIGINT
ENTRYPOINT ["start-postgres"]
CMD ["postgres"]

# Debezium's example: logical decoding is on, and the schema `inventory` has rows.
FROM postgres AS example-postgres
COPY inventory.sql /docker-entrypoint-initdb.d/
CMD ["postgres", "-c", "wal_level=logical"]

FROM vltava:shell AS zookeeper
COPY zookeeper /
HEALTHCHECK NONE
ENTRYPOINT ["/opt/java/bin/java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", "/opt/zookeeper/*", "-Dzookeeper.admin.enableServer=false"]
CMD ["org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "/tmp/zookeeper"]
