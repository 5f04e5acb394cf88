// Starts brokers, prints their process id, and waits for its input.
package main

import (
	"fmt"
	"log"

	"millrace.invalid/millracetest"
)

func main() {
	cluster, err := millracetest.New(millracetest.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Stop()
	fmt.Println(cluster.PID)
	_, _ = fmt.Scanln()
}
