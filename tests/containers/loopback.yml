# Joins every compose file of the tests. A port that is published without an address then stays on loopback.
services: {}
networks:
  default:
    driver_opts:
      com.docker.network.bridge.host_binding_ipv4: 127.0.0.1
