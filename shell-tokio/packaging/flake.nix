{
  description = "Mews, a lightweight, S3-compatible object store";

  # It needs Rust 1.100.
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";

  outputs =
    { self, nixpkgs }:
    let
      inherit (nixpkgs) lib;
      package =
        system:
        nixpkgs.legacyPackages.${system}.callPackage ./package.nix { };
    in
    {
      packages = lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] (system: {
        default = package system;
      });

      nixosModules.default =
        { pkgs, ... }:
        {
          imports = [ ./nixos.nix ];
          services.mews.package = lib.mkDefault self.packages.${pkgs.stdenv.hostPlatform.system}.default;
        };
    };
}
