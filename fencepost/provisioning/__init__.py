"""Commands that create or convert the folders of a cluster: init, join, grow, restore, migrate and voter prepare."""
