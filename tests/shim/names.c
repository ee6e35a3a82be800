/* Loaded with LD_PRELOAD under `flaredb start`: host names that a test controls.
 *
 * $FLAREDB_NAMES names a folder. A host name resolves to the IP address in the file of that name, if there is one.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
  int (*real_getaddrinfo)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
      dlsym(RTLD_NEXT, "getaddrinfo");
  const char *folder = getenv("FLAREDB_NAMES");
  char path[PATH_MAX], address[64];

  if (folder && host && snprintf(path, sizeof path, "%s/%s", folder, host) < (int)sizeof path) {
    FILE *file = fopen(path, "re");
    if (file) {
      if (fgets(address, sizeof address, file)) host = address;
      fclose(file);
    }
  }
  return real_getaddrinfo(host, service, hints, result);
}
