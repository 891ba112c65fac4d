terraform {
  required_providers {
    # conda-forge installs kreuzwerker/docker under this name.
    docker = { source = "registry.terraform.io/hashicorp/docker" }
  }
}

variable "release" {}

data "docker_image" "busybox" {
  name = "busybox:latest"
}

resource "docker_network" "plain" {
  name = "plain"
}

resource "docker_network" "bridge" {
  name     = "local"
  internal = true
  options  = { "com.docker.network.driver.mtu" = "1400" }
  ipam_config {
    subnet      = "10.71.0.0/24"
    gateway     = "10.71.0.254"
    ip_range    = "10.71.0.0/25"
    aux_address = { printer = "10.71.0.9" }
  }
  labels {
    label = "team"
    value = "shop"
  }
}

resource "docker_network" "only_subnet" {
  name = "only-subnet"
  ipam_config {
    subnet = "10.73.0.0/24"
  }
}

resource "docker_network" "overlay" {
  name       = "back"
  driver     = "overlay"
  attachable = true
  ipam_config {
    subnet  = "10.72.0.0/24"
    gateway = "10.72.0.1"
  }
}

resource "docker_volume" "data" {
  name        = "data"
  driver_opts = { type = "tmpfs", device = "tmpfs", o = "size=1m" }
  labels {
    label = "team"
    value = "shop"
  }
}

resource "docker_secret" "token" {
  name = "token"
  data = base64encode("hunter2")
  labels {
    label = "team"
    value = "shop"
  }
}

resource "docker_config" "settings" {
  name = "settings"
  data = base64encode("blue")
}

resource "docker_container" "plain" {
  name    = "plain"
  image   = data.docker_image.busybox.id
  command = ["sleep", "1d"]
  init    = true
  # dockerd would add its default.
  ulimit {
    name = "nofile"
    soft = 100
    hard = 200
  }
}

resource "docker_container" "rich" {
  name          = "rich"
  image         = data.docker_image.busybox.id
  entrypoint    = ["sleep"]
  command       = ["1d"]
  env           = ["Z=1", "A="]
  user          = "1:2"
  group_add     = ["7", "3"]
  working_dir   = "/tmp"
  hostname      = "box"
  domainname    = "example.test"
  restart       = "unless-stopped"
  read_only     = true
  stop_signal   = "KILL"
  stop_timeout  = 3
  memory        = 64
  memory_swap   = 128
  cpu_shares    = 512
  shm_size      = 8
  dns           = ["10.98.0.254"]
  dns_opts      = ["ndots:2"]
  dns_search    = ["example.test"]
  security_opts = ["no-new-privileges:true"]
  sysctls       = { "net.core.somaxconn" = "100" }
  tmpfs         = { "/run" = "rw,size=1024k" }
  log_driver    = "json-file"
  log_opts      = { max-size = "1m" }
  capabilities {
    add  = ["CAP_NET_ADMIN"]
    drop = ["ALL"]
  }
  devices {
    host_path      = "/dev/null"
    container_path = "/dev/sink"
    permissions    = "wr"
  }
  healthcheck {
    test     = ["CMD", "true"]
    interval = "1m0s"
  }
  host {
    host = "db"
    ip   = "10.0.0.9"
  }
  mounts {
    type   = "bind"
    source = "/usr"
    target = "/mnt"
    bind_options {
      propagation = "rprivate"
    }
  }
  volumes {
    volume_name    = docker_volume.data.name
    container_path = "/data"
  }
  networks_advanced {
    name    = docker_network.plain.name
    aliases = ["www"]
  }
  ports {
    internal = 80
    external = 8081
  }
  ulimit {
    name = "nofile"
    soft = 100
    hard = 200
  }
}

resource "docker_service" "plain" {
  name = "plain"
  task_spec {
    container_spec {
      image = "busybox:latest"
    }
  }
}

resource "docker_service" "rich" {
  name = "rich"
  task_spec {
    container_spec {
      image             = "busybox:latest"
      command           = ["sleep"]
      args              = ["1d"]
      env               = { RELEASE = var.release, A = "" }
      hostname          = "box"
      dir               = "/tmp"
      stop_signal       = "KILL"
      stop_grace_period = "10s"
      cap_add           = ["NET_ADMIN"]
      hosts {
        host = "db"
        ip   = "10.0.0.9"
      }
      healthcheck {
        test     = ["CMD", "true"]
        interval = "1s"
      }
      dns_config {
        nameservers = ["10.98.0.254"]
      }
      mounts {
        type   = "bind"
        source = "/usr"
        target = "/mnt"
        bind_options {
          propagation = "rprivate"
        }
      }
      mounts {
        type   = "volume"
        source = "cache"
        target = "/cache/"
        volume_options {
          driver_name = "local"
        }
      }
      secrets {
        secret_id   = docker_secret.token.id
        secret_name = docker_secret.token.name
        file_name   = "/run/secrets/password"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "app.conf"
      }
    }
    resources {
      limits {
        memory_bytes = 67108864
      }
    }
    restart_policy {
      condition    = "on-failure"
      delay        = "3s"
      max_attempts = 4
      window       = "10s"
    }
    placement {
      constraints = ["node.role == manager"]
    }
    networks_advanced {
      id      = docker_network.overlay.id
      aliases = ["www"]
    }
    log_driver {
      name    = "json-file"
      options = { max-size = "1m" }
    }
  }
  mode {
    replicated {
      replicas = 1
    }
  }
  update_config {
    max_failure_ratio = "0.1"
    monitor           = "0s"
  }
  endpoint_spec {
    ports {
      target_port    = 80
      published_port = 8080
    }
  }
}
