# NixOS module. The service is the package's mewsd.service, with another configuration file.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.mews;
  toml = pkgs.formats.toml { };
  file = toml.generate "mews.toml" cfg.settings;
  home = "/var/lib/mews";

  data = cfg.settings.data_dir;
  dirs = [
    cfg.settings.metadata_dir
  ]
  ++ (if lib.isList data then map (dir: dir.path) data else [ data ])
  ++ lib.optional (cfg.settings ? metadata_snapshots_dir) cfg.settings.metadata_snapshots_dir;
  otherDirs = lib.filter (dir: !lib.hasPrefix "${home}/" dir) dirs;

  # For `mews` on this machine.
  createToken = pkgs.writeShellScript "mews-admin-token" ''
    [ -e ${home}/admin.token ] && exit
    umask 077
    od -An -N 32 -t x1 /dev/urandom | tr -d ' \n' > ${home}/admin.token
  '';
in
{
  options.services.mews = {
    enable = lib.mkEnableOption "Mews, an S3-compatible object store";

    package = lib.mkOption {
      type = lib.types.package;
      description = "Package with `mewsd`, `mews` and the systemd unit.";
    };

    settings = lib.mkOption {
      inherit (toml) type;
      example = {
        replication_factor = 3;
        rpc_public_addr = "node1.example.org:3901";
        bootstrap_peers = [ "node2.example.org:3901" ];
        s3_api.root_domain = "s3.example.org";
      };
      description = ''
        Options of the configuration file; `mewsd config-reference` prints all. By default, a single node with an S3 API on port
        3900. Secrets belong into {option}`services.mews.credentials`, because everybody can read the Nix store.
      '';
    };

    credentials = lib.mkOption {
      type = lib.types.attrsOf lib.types.str;
      default = { };
      example = {
        rpc_secret = "/run/secrets/mews-rpc";
        encryption_key = "/run/secrets/mews-encryption";
      };
      description = "Files with secrets, by option: `rpc_secret`, `encryption_key`, `admin_token` and `metrics_token`.";
    };
  };

  config = lib.mkIf cfg.enable {
    # The same defaults as in the other packages, but without websites: an upgrade must open no port.
    services.mews.settings = lib.mapAttrsRecursive (_: lib.mkDefault) (removeAttrs (lib.importTOML ./mews.toml) [ "s3_web" ]);

    environment.systemPackages = [ cfg.package ];
    users.users.mews = {
      isSystemUser = true;
      group = "mews";
      inherit home;
    };
    users.groups.mews = { };
    systemd.tmpfiles.rules = map (dir: "d '${dir}' 0700 mews mews") otherDirs;

    systemd.packages = [ cfg.package ];
    systemd.services.mewsd = {
      wantedBy = [ "multi-user.target" ];
      restartTriggers = [ file ];
      unitConfig.RequiresMountsFor = [ cfg.settings.metadata_dir ];
      # The daemon decides whether it can start without a data disk.
      unitConfig.WantsMountsFor = dirs;
      environment = lib.mapAttrs' (name: _: {
        name = "MEWS_${lib.toUpper name}_FILE";
        value = "%d/${name}";
      }) cfg.credentials;
      serviceConfig = {
        ExecStartPre = [ createToken ];
        # The empty string removes the command of the package.
        ExecStart = [
          ""
          "${cfg.package}/bin/mewsd serve --config ${file}"
        ];
        LoadCredential = lib.mapAttrsToList (name: path: "${name}:${path}") cfg.credentials;
        ReadWritePaths = map (dir: "-${dir}") otherDirs;
      };
    };
  };
}
