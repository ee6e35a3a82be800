{
  description = "FlareDB: a distributed SQL database that speaks PostgreSQL's wire protocol";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";

  outputs = { self, nixpkgs }:
    let
      manifest = builtins.fromTOML (builtins.readFile ./Cargo.toml);
      systems = [ "x86_64-linux" "aarch64-linux" ];
      forEach = make: nixpkgs.lib.genAttrs systems (system: make nixpkgs.legacyPackages.${system});
      # bindgen reads RocksDB's C header through libclang; RocksDB and USearch are compiled from their crates' own sources, by stdenv's C++ compiler.
      environment = pkgs: {
        LIBCLANG_PATH = "${pkgs.libclang.lib}/lib";
        BINDGEN_EXTRA_CLANG_ARGS = "-isystem ${pkgs.libclang.lib}/lib/clang/${pkgs.lib.versions.major pkgs.libclang.version}/include -isystem ${pkgs.glibc.dev}/include";
      };
    in
    {
      packages = forEach (pkgs: {
        default = pkgs.rustPlatform.buildRustPackage ({
          pname = "flaredb";
          inherit (manifest.workspace.package) version;
          src = self;
          cargoLock.lockFile = ./Cargo.lock;
          cargoBuildFlags = [ "-p" "server" "--bin" "flaredb" ];
          # jemalloc is built by make.
          nativeBuildInputs = [ pkgs.gnumake pkgs.installShellFiles ];
          # The tests start clusters and real clients: they run by `./dev test` in the dev shell.
          doCheck = false;
          postInstall = ''
            installShellCompletion --cmd flaredb \
              --bash <($out/bin/flaredb generate completions bash) \
              --zsh <($out/bin/flaredb generate completions zsh) \
              --fish <($out/bin/flaredb generate completions fish)
            mkdir manual
            $out/bin/flaredb generate man --out manual
            installManPage manual/*.1
            install -D -m 644 -t $out/share/flaredb/monitoring packaging/monitoring/{alerts.yml,prometheus.yml,dashboard.json}
            install -D -m 644 -t $out/share/doc/flaredb LICENSE NOTICE
          '';
          meta = {
            description = "Distributed SQL database that speaks PostgreSQL's wire protocol";
            license = pkgs.lib.licenses.asl20;
            mainProgram = "flaredb";
          };
        } // environment pkgs);
      });

      devShells = forEach (pkgs: {
        default = pkgs.mkShell ({
          # jemalloc's configure script fails when _FORTIFY_SOURCE meets the -O0 of a debug build.
          hardeningDisable = [ "fortify" ];
          packages = with pkgs; [
            cargo
            rustc
            clippy
            rustfmt
            cargo-nextest
            gnumake
            curl
            postgresql
            (python3.withPackages (python: [ python.psycopg ]))
          ];
        } // environment pkgs);
      });
    };
}
