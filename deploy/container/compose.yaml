# Three voters and a worker on one host. See `fencepost docs operate/containers`.
name: fencepost

x-part: &part
  image: fencepost
  pull_policy: never  # built locally; never pull an unrelated image of the same name
  # The kernel drops a signal to PID 1 until the program has installed a handler.
  init: true
  restart: unless-stopped
  stop_grace_period: 40s  # a worker needs 30 s, and a voter without a successor 35 s
  logging: { driver: local }  # rotates logs, unlike Docker's default

x-voter: &voter
  <<: *part
  stdin_open: true  # for recovery commands (`fencepost docs recovery`); attaching requires access to Docker
  # A voter needs only its data directory and the network.
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # This checks readiness. Compose does not restart unhealthy containers; orchestrators that do, such as Swarm, must use
  # /healthz instead, because restarting a voter that is waiting for its peers does not help.
  healthcheck:
    interval: 10s
    timeout: 5s
    start_period: 30s
    test:
      - CMD
      - python3
      - -c
      - |
        import http.client, ssl
        trusting = ssl.create_default_context(cafile="/etc/fencepost/credentials/ca.pem")
        trusting.check_hostname = False  # the certificate has the voter's name, not the loopback address
        voter = http.client.HTTPSConnection("127.0.0.1", 7401, timeout=4, context=trusting)
        voter.request("GET", "/readyz")
        raise SystemExit(voter.getresponse().status != 200)

services:
  node1:
    <<: *voter
    hostname: node1
    command: [runner, --config, /etc/fencepost/node1.toml]
    volumes: ["node1:/etc/fencepost"]
  node2:
    <<: *voter
    hostname: node2
    command: [runner, --config, /etc/fencepost/node2.toml]
    volumes: ["node2:/etc/fencepost"]
  node3:
    <<: *voter
    hostname: node3
    command: [runner, --config, /etc/fencepost/node3.toml]
    volumes: ["node3:/etc/fencepost"]

  # No further sandboxing: every command would inherit it.
  worker1:
    <<: *part
    hostname: worker1
    command: [worker, --config, /etc/fencepost-worker/worker.toml]  # no --hand-over: jobs die with the container
    environment: {FENCEPOST_TERMINATION_GRACE: "30"}  # otherwise it allows for the 10 s of a plain `docker stop`
    volumes: ["worker1:/etc/fencepost-worker"]
    depends_on: [node1, node2, node3]  # stops before the voters, so that they receive its final reports

  # Run `docker compose run --rm init` once to create the cluster. Each volume gets only its own service's files.
  init:
    image: fencepost
    pull_policy: never
    profiles: [init]
    user: root  # new volumes are owned by root
    network_mode: none
    volumes: ["node1:/new/node1", "node2:/new/node2", "node3:/new/node3", "worker1:/new/worker1"]
    entrypoint: [sh, -euc]
    command:
      - |
        umask 077
        for volume in /new/*; do
          if [ -n "$$(ls -A "$$volume")" ]; then
            echo "the volume $${volume##*/} is not empty: there is a cluster already, or a part of one; nothing was changed" >&2
            exit 1
          fi
        done
        cd "$$(mktemp -d)"
        fencepost init cluster --voters 3 --workers 1 --host node1=node1 --host node2=node2 --host node3=node3 > init.log
        cd cluster
        mkdir /new/worker1/credentials /new/worker1/data
        mv data/worker1 /new/worker1/data
        mv worker.toml /new/worker1
        mv credentials/worker1.pem /new/worker1/credentials
        cp credentials/ca.pem credentials/worker1.token /new/worker1/credentials
        for node in node1 node2 node3; do
          mkdir "/new/$$node/data"
          mv "data/$$node" "/new/$$node/data"
          cp -r credentials operator.toml recovery.toml "/new/$$node"
          sed '/^management = /a probes = "0.0.0.0:7401"' "$$node.toml" > "/new/$$node/$$node.toml"
        done
        chmod 700 /new/*
        chown -R fencepost:fencepost /new
        sync
        echo "made node1, node2, node3 and worker1; next: docker compose up --detach --wait"

volumes:
  node1:
  node2:
  node3:
  worker1:
