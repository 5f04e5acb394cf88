#!/bin/bash
# Runs while the image is built. It creates the user, and the folders and programs that Kafka's images have.
set -eu
here=/usr/local/lib/millrace
groupadd --gid 9092 millrace
useradd --uid 9092 --gid 9092 --home-dir /var/lib/millrace --shell /usr/sbin/nologin millrace

# Docker and OpenShift give the group 0 to a user that the image lacks.
own=(install -o millrace -g 0 -m 0775)
"${own[@]}" -d /opt/{,bitnami/}kafka{,/bin,/config} /etc/kafka{,/docker,/secrets} /etc/confluent/docker
# A new volume takes the mode of its folder, and must suit any `user`.
"${own[@]}" -m 0777 -d /var/lib/{millrace,kafka,kafka/data,kraft-combined-logs} /bitnami{,/kafka,/kafka/data} /data \
  /kafka{,/kafka-logs} /tmp/{kafka,kraft-combined}-logs /opt/{,bitnami/}kafka/data
mkdir -p /opt/bitnami/scripts/kafka
# Runs a program as the user of Kafka's images, so that no step needs root. See `choose_user`.
install -o 1000 -g millrace -m 4550 -D /usr/bin/env "$here/as-1000/env"

# Testcontainers and start scripts append their own steps to these files.
printf '#!/bin/bash\nset -e\n' >/tmp/configure
: | tee /tmp/ensure >/tmp/bash-config
for folder in /etc/{kafka,confluent}/docker; do "${own[@]}" /tmp/{configure,ensure,bash-config} "$folder"; done
rm /tmp/{configure,ensure,bash-config}

for link in /usr/local/bin/millrace-entrypoint {,/opt/bitnami/scripts/kafka}/entrypoint.sh /__cacert_entrypoint.sh; do
  ln -s "$here/entrypoint.sh" "$link"
done
links=(/etc/{kafka,confluent}/docker/{run,launch} {,/opt/bitnami/scripts/kafka}/run.sh /usr/bin/{nc,cub,route,start-kafka.sh})
for tool in zookeeper-server-start kafka-{topics,configs,storage,acls,cluster,metadata-quorum,broker-api-versions} \
  kafka-{consumer-groups,console-producer,console-consumer,server-start,get-offsets,run-class}; do
  links+=("/usr/bin/$tool" {/usr,/opt/kafka,/opt/bitnami/kafka}"/bin/$tool.sh")
done
for link in "${links[@]}"; do [[ -e $link ]] || ln -s "$here/tools.sh" "$link"; done
