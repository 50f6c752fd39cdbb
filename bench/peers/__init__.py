"""The systems that Fencepost is compared with: etcd, Procrastinate and APScheduler."""
