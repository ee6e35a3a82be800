{
  description = "FlareDB: a distributed SQL database that speaks PostgreSQL's wire protocol";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";

  outputs = { self, nixpkgs }:
    let
      manifest = builtins.fromTOML (builtins.readFile ./Cargo.toml);
      systems = [ "x86_64-linux" "aarch64-linux" ];
      forEach = make: nixpkgs.lib.genAttrs systems (system: make nixpkgs.legacyPackages.${system});
    in
    {
      packages = forEach (pkgs: {
        default = pkgs.rustPlatform.buildRustPackage {
          pname = "flaredb";
          inherit (manifest.workspace.package) version;
          src = self;
          cargoLock.lockFile = ./Cargo.lock;
          cargoBuildFlags = [ "-p" "cli" "--bin" "flaredb" ];
          # RocksDB, USearch and jemalloc are compiled from their crates' sources. bindgen reads RocksDB's header through libclang.
          nativeBuildInputs = [ pkgs.rustPlatform.bindgenHook pkgs.installShellFiles ];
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
        };
      });

      devShells = forEach (pkgs: {
        default = pkgs.mkShell {
          # jemalloc's configure script fails when _FORTIFY_SOURCE meets the -O0 of a debug build.
          hardeningDisable = [ "fortify" ];
          buildInputs = [ pkgs.zstd ];
          # The shell's standard environment has c++, ar and make.
          packages = with pkgs; [
            cargo
            rustc
            clippy
            rustfmt
            cargo-nextest
            # This hook sets LIBCLANG_PATH.
            rustPlatform.bindgenHook
            pkg-config
            curl
            openssl
            git
            # The tests compare psql's exact output, so this is the version that CI has.
            postgresql_15
            chromium
            chromedriver
            (python3.withPackages (python: [ python.psycopg python.selenium ]))
            shellcheck
            ruff
            mypy
            nodejs_26
            actionlint
            cargo-deny
          ];
        };
      });
    };
}
