pluginManagement {
    repositories {
        google()
        mavenCentral()
    }
}

dependencyResolutionManagement {
    repositoriesMode.set(RepositoriesMode.FAIL_ON_PROJECT_REPOS)
    repositories {
        // Tidewire is in no registry. `mvn install` in clients/kotlin puts it into your local repository.
        exclusiveContent {
            forRepository { mavenLocal() }
            filter { includeGroup("io.github.tidewire") }
        }
        google()
        mavenCentral()
    }
}

rootProject.name = "orders"
include(":app")
